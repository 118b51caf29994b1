// Runs cli/templates/assistant in Chromium, with each of its workers. The tests are imported into one file, so that they
// share one build of the example and one browser.
// @tier slow
import "./assistant-example/workers.js";
import "./assistant-example/screens.js";
import "./assistant-example/images-and-approvals.js";
import "./assistant-example/branches.js";
import "./assistant-example/sidebar.js";
import "./assistant-example/tasks.js";
import "./assistant-example/real-model.js";
