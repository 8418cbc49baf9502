export default {
  "lang": "tk",
  "dir": "ltr",
  "greeting": "Näme bolmalydygyny aýdyň.",
  "intro": "Bu görkeziş modeli diňe hereket edýän reňkli şekilleri tanaýar.",
  "ideas": [
    "uly mämişi top ýuwaş-ýuwaşdan saga hereket edýär, goýy gök fonda",
    "uly melewşe top haýal kiçelýär, çal fonda",
    null,
    "uly gök kwadrat haýal aşak düşýär, gara fonda",
    "uly gülgüne halka haýal ýokaryk galýar, gara fonda"
  ]
};
