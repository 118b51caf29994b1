import { createRoot } from "react-dom/client";
import { App } from "./app/app";
import "./styles/base.css";
import "./styles/controls.css";
import "./styles/layout.css";

createRoot(document.getElementById("root") as HTMLElement).render(<App />);
