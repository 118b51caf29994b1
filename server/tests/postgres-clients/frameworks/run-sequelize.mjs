// Sequelize: sync, associations, upserts, transactions and the query interface of migrations.
import { DataTypes, Op, Sequelize } from "sequelize";

const sequelize = new Sequelize(process.env.DATABASE_URL, {
  logging: false,
  define: { timestamps: false },
});
const show = (value) => console.log(JSON.stringify(value));
const User = sequelize.define("User", {
  email: { type: DataTypes.STRING, unique: true, allowNull: false },
  role: { type: DataTypes.ENUM("member", "admin"), defaultValue: "member" },
  tags: DataTypes.ARRAY(DataTypes.TEXT),
  profile: DataTypes.JSONB,
});
const Post = sequelize.define(
  "Post",
  { title: DataTypes.TEXT, stars: DataTypes.STRING },
  { indexes: [{ fields: ["title"] }] },
);
User.hasMany(Post, { onDelete: "CASCADE" });
Post.belongsTo(User);

await sequelize.sync();
await sequelize.sync();
const posts = [
  { title: "First", stars: "5" },
  { title: "Second", stars: "12" },
];
const ada = await User.create(
  {
    email: "ada@example.com",
    tags: ["a", "b"],
    profile: { city: "Oslo" },
    Posts: posts,
  },
  { include: [Post] },
);
await User.upsert({ email: "bob@example.com" });
await User.upsert({ email: "bob@example.com", role: "admin" });
show(
  await User.findAll({
    include: Post,
    order: ["id", [Post, "title"]],
    limit: 2,
    attributes: ["id", "email", "role"],
  }),
);
show(
  await User.count({
    where: {
      tags: { [Op.contains]: ["a"] },
      "profile.city": { [Op.iLike]: "os%" },
    },
  }),
);
await User.create({ email: "ada@example.com" }).catch((error) =>
  show(error.name),
);
await sequelize.transaction((transaction) =>
  Post.update({ title: "Edited" }, { where: { stars: "5" }, transaction }),
);

const schema = sequelize.getQueryInterface();
await schema.changeColumn("Posts", "stars", {
  type: 'INTEGER USING CAST("stars" AS INTEGER)',
});
await schema.addColumn("Posts", "isDraft", {
  type: DataTypes.BOOLEAN,
  defaultValue: false,
  allowNull: false,
});
show(
  Object.entries(await schema.describeTable("Posts"))
    .map(([name, { type }]) => `${name} ${type}`)
    .sort(),
);
show(
  await Post.findAll({
    attributes: ["title", "stars"],
    order: [["stars", "DESC"]],
  }),
);
await ada.destroy();
show(await Post.count());
await sequelize.drop({});
await sequelize.close();
