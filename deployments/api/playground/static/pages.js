// The pages beside that of the videos
import { Analytics } from "./analytics.js";
import { GraphPage, POLL_MS } from "./graph.js";
import { Operator } from "./operator.js";
import { Storyboard } from "./storyboard.js";
import { Usage } from "./usage.js";

/** By their names in the address, #NAME or #NAME/DETAIL. A `View` renders a <main>, and gets `graph`, its `problem`, `renewGraph` and `detail`.
 *
 * A page with `pollMs` gets the graph so often, and says by itself when none comes. */
export const PAGES = new Map([
  ["storyboard", { title: "Storyboard", View: Storyboard }],
  ["graph", { title: "Graph", View: GraphPage, pollMs: POLL_MS }],
  ["analytics", { title: "Analytics", View: Analytics }],
  ["usage", { title: "Usage", View: Usage }],
  ["operator", { title: "Operator", View: Operator }],
]);
