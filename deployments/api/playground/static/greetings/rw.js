export default {
  "lang": "rw",
  "dir": "ltr",
  "ideas": [
    "umupira munini w'umuhondo uri kuzenguruka mu ruziga buhoro, imbuganyuma y'umukara",
    "umupira munini w'umweru uri kugenda uba munini buhoro, imbuganyuma y'icyatsi kijya gusa n'ubururu",
    "umupira munini w'oranje uri kugana iburyo buhoro, imbuganyuma y'ubururu bwijimye",
    null,
    "impeta nini y'iroza iri kuzamuka buhoro, imbuganyuma y'umukara",
    null
  ]
};
