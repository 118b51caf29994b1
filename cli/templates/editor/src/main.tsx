import { App } from "./app";
import { start } from "./shared/start";
import "./shared/base.css";
import "./style.css";

start({ App });
