export default {
  "lang": "br",
  "dir": "ltr",
  "greeting": "Lavarit petra a rank c'hoarvezout.",
  "intro": "Ar patrom diskouez-mañ n'anavez nemet stummoù livet o fiñval.",
  "ideas": [
    "ur volotenn vras orañjez o vont gorrek war-du an tu dehou war un drekleur glas teñval",
    "ur volotenn vras vouk o vihanaat gorrek war un drekleur louet",
    "ur volotenn vras wenn o vrasaat gorrek war un drekleur glas-gwer",
    null,
    null
  ]
};
