// The pages beside that of the videos
import { Analytics } from "./analytics.js";

/** By their names in the address, #NAME or #NAME/DETAIL. A `View` renders a <main>, and gets `graph` and `detail`. */
export const PAGES = new Map([
  ["analytics", { title: "Analytics", View: Analytics }],
]);
