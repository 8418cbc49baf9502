// The pages beside that of the videos
import { Analytics } from "./analytics.js";
import { Operator } from "./operator.js";
import { Usage } from "./usage.js";

/** By their names in the address, #NAME or #NAME/DETAIL. A `View` renders a <main>, and gets `graph` and `detail`. */
export const PAGES = new Map([
  ["analytics", { title: "Analytics", View: Analytics }],
  ["usage", { title: "Usage", View: Usage }],
  ["operator", { title: "Operator", View: Operator }],
]);
