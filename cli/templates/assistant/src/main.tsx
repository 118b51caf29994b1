import { App } from "./app";
import { start } from "./shared/start";
import "./shared/base.css";
import "./style.css";
import "./tasks.css";

start({ App });

// Only a build can open offline, because the development server has no list of files.
if (import.meta.env.MODE !== "development")
  void navigator.serviceWorker?.register("service-worker.js");
