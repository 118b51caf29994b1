"""Django: the migrations of its own apps, the schema editor, and the ORM."""

import os
from urllib.parse import urlsplit

import django
from django.conf import settings

URL = urlsplit(os.environ["DATABASE_URL"])
settings.configure(
    SECRET_KEY="test",
    USE_TZ=True,
    TIME_ZONE="UTC",
    INSTALLED_APPS=[f"django.contrib.{app}" for app in ("contenttypes", "auth", "sessions", "sites", "admin")],
    DATABASES={
        "default": {
            "ENGINE": "django.db.backends.postgresql",
            "NAME": URL.path[1:],
            "USER": URL.username,
            "PASSWORD": URL.password,
            "HOST": URL.hostname,
            "PORT": URL.port,
        }
    },
)
django.setup()

from django.contrib.auth.models import Group, Permission, User  # noqa: E402
from django.core.management import call_command  # noqa: E402
from django.db import IntegrityError, connection, models, transaction  # noqa: E402
from django.db.models import Count, Exists, F, OuterRef, Q, Sum  # noqa: E402


class Post(models.Model):
    author = models.ForeignKey(User, models.CASCADE, related_name="+")
    title = models.CharField(max_length=50, db_index=True)
    views = models.IntegerField(default=0)
    extra = models.JSONField(default=dict)

    class Meta:
        app_label = "sites"


def field(model_field, name):
    model_field.set_attributes_from_name(name)
    return model_field


call_command("migrate", verbosity=0)
print(sorted(connection.introspection.table_names()), Permission.objects.count())
with connection.schema_editor() as editor:
    editor.create_model(Post)

ada, bob = (User.objects.create(username=name) for name in ("ada", "bob"))
editors, _ = Group.objects.get_or_create(name="editors")
editors.permissions.set(Permission.objects.filter(codename__startswith="change"))
ada.groups.add(editors)
print(sorted(ada.get_all_permissions()), bob.has_perm("auth.change_user"))

Post.objects.bulk_create(Post(author=ada if n % 3 else bob, title=f"Post {n}", extra={"n": n}) for n in range(6))
print(Post.objects.filter(Q(title__icontains="post 1") | Q(extra__n__gte=4)).update(views=F("views") + 10))
print(list(Post.objects.values("author__username").annotate(n=Count("*"), views=Sum("views")).order_by("author__username")))
print([post.author.username for post in Post.objects.select_related("author").order_by("-views", "title")[:3]])
popular = Post.objects.filter(author=OuterRef("pk"), views__gt=0)
print(list(User.objects.filter(Exists(popular)).order_by("username").values_list("username", flat=True)))

with transaction.atomic():
    Post.objects.create(author_id=99, title="Before its author")
    User.objects.create(id=99, username="cat")
try:
    with transaction.atomic():
        Post.objects.create(author_id=100, title="Orphan")
except IntegrityError:
    print("rejected at COMMIT")
print(ada.delete()[0], Post.objects.count())

with connection.schema_editor() as editor:
    editor.alter_field(Post, Post._meta.get_field("views"), field(models.CharField(max_length=5), "views"))
    editor.alter_field(Post, Post._meta.get_field("title"), field(models.TextField(unique=True), "title"))
    editor.remove_field(Post, Post._meta.get_field("author"))
with connection.cursor() as cursor:
    cursor.execute("SELECT title, views FROM sites_post ORDER BY title")
    print(cursor.fetchall(), sorted(connection.introspection.get_constraints(cursor, "sites_post")))
call_command("migrate", "admin", "zero", verbosity=0)
print("django_admin_log" in connection.introspection.table_names())
