import { Plus, Rss } from "lucide-react";
import type { ReactNode } from "react";
import { Link, useLocation } from "wouter";
import { Button } from "~/components/button";
import { SearchField } from "~/components/fields";
import { List } from "~/components/list";
import { PageHeader } from "~/components/page-elements";
import { Empty, QueryContent } from "~/components/placeholders";
import { useDialog } from "~/components/use-dialog";
import { useCommands } from "~/lib/commands";
import { count, matches } from "~/lib/format";
import { useDraft } from "~/lib/input-drafts";
import { useConnection } from "~/lib/session-context";
import { CreateTopicDialog, RemoveDialog } from "./topic-dialogs";
import { TopicView } from "./topic-view";
import {
  describeRetention,
  type Topic,
  topicsOf,
  useTopicRows,
} from "./topics";

export function Page(): ReactNode {
  const [path, navigate] = useLocation();
  const name = path.split("/")[2];
  const query = useTopicRows();
  // The dialog must outlive the topic's view, which a poll can remove before the response to DROP TOPIC arrives.
  const { dialog, show, close } = useDialog();
  const drop = (topic: Topic) =>
    show(
      <RemoveDialog
        topic={topic}
        verb="Drop"
        onDone={() => navigate("/topics")}
        onClose={close}
      />,
    );
  return (
    <>
      <QueryContent query={query}>
        {(rows) => {
          const topics = topicsOf(rows);
          if (!name) return <TopicList topics={topics} />;
          const topic = topics.find((topic) => topic.name === name);
          return topic ? (
            <TopicView key={name} topic={topic} onDrop={() => drop(topic)} />
          ) : (
            <Empty
              icon={Rss}
              title="Topic not found"
              action={<Link href="/topics">List the topics</Link>}
            >
              There is no topic named {name}.
            </Empty>
          );
        }}
      </QueryContent>
      {dialog}
    </>
  );
}

function TopicList({ topics }: { topics: Topic[] }): ReactNode {
  const mayManage = useConnection().isAtLeast("dba");
  const [search, setSearch] = useDraft("search/topics", "");
  const { dialog, show, close } = useDialog();
  const create = () => show(<CreateTopicDialog onClose={close} />);
  useCommands([mayManage && { name: "New topic", run: create }]);
  return (
    <>
      <PageHeader title="Topics" about="Change streams and their consumers">
        <SearchField
          label="Search topics"
          value={search}
          onChange={setSearch}
        />
        {mayManage && (
          <Button look="primary" icon={Plus} onClick={create}>
            New topic
          </Button>
        )}
      </PageHeader>
      <div className="content">
        <div className="card">
          <List
            isSearchable
            label="Topics"
            items={topics.filter(({ name }) => matches(search, name))}
            keyOf={({ name }) => name}
            empty={
              search
                ? "No matching topics. Try a different search."
                : "There are no topics. A dba can create one to capture the changes to a table."
            }
            columns={{
              name: ({ name }) => <Link href={`/topics/${name}`}>{name}</Link>,
              sources: ({ sources }) =>
                [...new Set(sources.map(({ table }) => table))].join(", ") ||
                "–",
              messages: ({ messages }) => count(messages),
              "consumer groups": ({ groups }) => groups.length,
              "highest lag": ({ groups }) =>
                groups.length > 0
                  ? count(Math.max(...groups.map(({ lag }) => Number(lag))))
                  : "–",
              retention: describeRetention,
            }}
          />
        </div>
      </div>
      {dialog}
    </>
  );
}
