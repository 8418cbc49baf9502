export default {
  "lang": "eo",
  "dir": "ltr",
  "greeting": "Diru, kio okazu.",
  "intro": "Ĉi tiu demonstra modelo konas nur kolorajn formojn en moviĝo.",
  "ideas": [
    "granda oranĝa pilko moviĝas malrapide dekstren sur malhelblua fono",
    "granda viola pilko malgrandiĝas malrapide sur griza fono",
    "granda blanka globo, kiu kreskas malrapide, bluverda fono",
    "granda blua kvadrato moviĝas malrapide malsupren sur nigra fono",
    "granda roza ringo moviĝas malrapide supren sur nigra fono"
  ]
};
