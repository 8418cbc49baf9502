export default {
  "lang": "rw",
  "dir": "ltr",
  "ideas": [
    "umupira munini w'oranje uri kugana iburyo buhoro, imbuganyuma y'ubururu bwijimye",
    null,
    null,
    null,
    "impeta nini y'iroza iri kuzamuka buhoro, imbuganyuma y'umukara",
    "imbuganyuma y'umukara, umupira munini w'umuhondo uri kujya hasi buhoro"
  ]
};
