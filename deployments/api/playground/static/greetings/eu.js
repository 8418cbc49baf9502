export default {
  "lang": "eu",
  "dir": "ltr",
  "greeting": "Esan zer gertatu behar duen.",
  "intro": "Demo-eredu honek koloretako forma mugikorrak baino ez ditu ezagutzen.",
  "ideas": [
    "hondo urdin ilun batean, bola laranja handi bat astiro eskuinera mugitzen da",
    "pilota more handi bat poliki txikitzen da hondo gris batean",
    "pilota zuri handi bat poliki handitzen da hondo berde urdinxka batean",
    "astiro jaisten den karratu urdin handi baten bideoa, hondo beltz batekin",
    "hondo beltz batean, eraztun arrosa handi bat poliki igotzen da"
  ]
};
