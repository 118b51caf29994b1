// Runs LangGraph.js agents on its PostgreSQL checkpointer.

import { AIMessage } from "@langchain/core/messages";
import {
  Command,
  interrupt,
  MessagesAnnotation,
  Send,
  START,
  StateGraph,
} from "@langchain/langgraph";
import { PostgresSaver } from "@langchain/langgraph-checkpoint-postgres";

process.env.LANGSMITH_TRACING = "false";

const thread = (name) => ({ configurable: { thread_id: name } });
const texts = (state) => state.messages.map((message) => message.content);
const print = (label, value) => console.log(label, JSON.stringify(value));

async function steps(checkpoints) {
  const found = [];
  for await (const checkpoint of checkpoints)
    found.push(checkpoint.metadata.step);
  return found;
}

function oneStep(reply, checkpointer) {
  return new StateGraph(MessagesAnnotation)
    .addNode("step", (state) => ({ messages: [new AIMessage(reply(state))] }))
    .addEdge(START, "step")
    .compile({ checkpointer });
}

async function conversation(saver) {
  const graph = oneStep(
    (state) => state.messages.at(-1).content.toUpperCase(),
    saver,
  );
  const config = thread("chat");
  const say = async (text, where) =>
    texts(await graph.invoke({ messages: [text] }, where));
  print("turn", await say("hello", config));
  const earlier = (await graph.getState(config)).config;
  print("turn", await say('it\'s \\ "é" 🙂', config));
  print("other thread", await say("hi", thread("other")));
  print("history", await steps(graph.getStateHistory(config)));
  print("page", await steps(saver.list(config, { before: earlier, limit: 1 })));
  print(
    "filter",
    await steps(saver.list(config, { filter: { source: "input" } })),
  );
  print(
    "fork",
    await say(
      "again",
      await graph.updateState(earlier, { messages: ["fork"] }),
    ),
  );
  await saver.prune(["chat"]);
  print("pruned", [await steps(saver.list(config)), await say("more", config)]);
  await saver.deleteThread("chat");
  print("deleted", await steps(saver.list(config)));
}

async function interruptedSubgraph(checkpointer) {
  const ask = oneStep(() => interrupt("approve?"));
  const graph = new StateGraph(MessagesAnnotation)
    .addNode("square", ({ number }) => ({
      messages: [String(number * number)],
    }))
    .addNode("ask", ask)
    .addConditionalEdges(START, () =>
      [1, 2, 3].map((number) => new Send("square", { number })),
    )
    .addEdge("square", "ask")
    .compile({ checkpointer });
  const config = thread("approval");
  print(
    "interrupt",
    (await graph.invoke({ messages: [] }, config)).__interrupt__[0].value,
  );
  print(
    "subgraph",
    texts(
      (await graph.getState(config, { subgraphs: true })).tasks[0].state.values,
    ),
  );
  print(
    "resumed",
    texts(await graph.invoke(new Command({ resume: "yes" }), config)),
  );
}

for (const schema of ["public", "agents"]) {
  const saver = PostgresSaver.fromConnString(process.env.DATABASE_URL, {
    schema,
  });
  await saver.setup();
  await saver.setup();
  await conversation(saver);
  await interruptedSubgraph(saver);
  await saver.end();
}
