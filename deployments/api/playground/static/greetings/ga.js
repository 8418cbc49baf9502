export default {
  "lang": "ga",
  "dir": "ltr",
  "greeting": "Abair cad atá le tarlú.",
  "intro": "Ní aithníonn an tsamhail taispeána seo ach cruthanna daite atá ag gluaiseacht.",
  "ideas": [
    "liathróid mhór oráiste ag bogadh go mall ar dheis ar chúlra dúghorm",
    "liathróid mhór chorcra ag dul i laghad go mall ar chúlra liath",
    "liathróid mhór bhán ag dul i méid go mall ar chúlra glasghorm",
    "cearnóg mhór ghorm atá ag bogadh go mall síos, cúlra dubh",
    "fáinne mór bándearg atá ag bogadh go mall suas, cúlra dubh"
  ]
};
