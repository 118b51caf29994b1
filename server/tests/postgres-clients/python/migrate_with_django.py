"""Runs Django's migrator for failed-migrations.test.ts. The second migration exists if its last statement is given."""

import os
import sys
from pathlib import Path
from urllib.parse import urlsplit

import django
from django.conf import settings
from django.core.management import call_command

LAST_STATEMENT = sys.argv[1]

INITIAL = """
operations = [
    migrations.CreateModel("Legacy", [("id", models.IntegerField(primary_key=True))], {"db_table": "legacy"}),
    migrations.CreateModel(
        "Note",
        [("id", models.IntegerField(primary_key=True)), ("title", models.TextField()), ("stars", models.TextField())],
        {"db_table": "notes"},
    ),
]
"""

CHANGE = f"""
dependencies = [("app", "0001_initial")]
operations = [
    migrations.CreateModel("Tag", [("id", models.AutoField(primary_key=True))], {{"db_table": "tags"}}),
    migrations.DeleteModel("Legacy"),
    migrations.AddField("Note", "heading", models.TextField(null=True)),
    migrations.RunPython(lambda apps, _: apps.get_model("app", "Note").objects.update(heading=models.F("title"))),
    migrations.RemoveField("Note", "title"),
    migrations.AlterField("Note", "stars", models.IntegerField()),
    migrations.AddIndex("Note", models.Index(fields=["heading"], name="headings")),
    migrations.RunSQL({LAST_STATEMENT!r}),
]
"""


def write_migration(name, body):
    lines = "".join(f"    {line}\n" for line in body.strip().splitlines())
    Path(f"app/migrations/{name}.py").write_text(
        f"from django.db import migrations, models\nclass Migration(migrations.Migration):\n{lines}"
    )


Path("app/migrations").mkdir(parents=True, exist_ok=True)
Path("app/migrations/__init__.py").touch()
write_migration("0001_initial", INITIAL)
if LAST_STATEMENT:
    write_migration("0002_change", CHANGE)

sys.path.append(os.getcwd())
URL = urlsplit(os.environ["DATABASE_URL"])
settings.configure(
    INSTALLED_APPS=["app"],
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
call_command("migrate")
