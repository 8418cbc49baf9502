export default {
  "lang": "la",
  "dir": "ltr",
  "greeting": "Dic quid fieri debeat.",
  "intro": "Hoc exemplar demonstrativum nihil novit nisi figuras coloratas quae moventur.",
  "ideas": [
    "sphaera aurantiaca magna tarde ad dextram movetur, in campo caeruleo obscuro",
    "in campo griseo magna sphaera purpurea lente minuitur",
    "magna pila alba lente crescit in campo viridi caeruleo",
    "magnum quadratum caeruleum lente descendit in campo nigro",
    "in campo nigro magnus anulus roseus lente sursum movetur"
  ]
};
