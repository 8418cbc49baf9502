export default {
  "lang": "rw",
  "dir": "ltr",
  "ideas": [
    "umupira munini w'umuhondo uri kuzenguruka mu ruziga buhoro, imbuganyuma y'umukara",
    null,
    "umupira munini w'oranje uri kugana iburyo buhoro, imbuganyuma y'ubururu bwijimye",
    null,
    "impeta nini y'iroza iri kuzamuka buhoro, imbuganyuma y'umukara",
    null
  ]
};
