export default {
  "lang": "lv",
  "dir": "ltr",
  "greeting": "Pasakiet, kam jānotiek.",
  "intro": "Šis demonstrācijas modelis pazīst tikai krāsainas figūras kustībā.",
  "ideas": [
    "īss video: liela oranža bumba lēni virzās pa labi, tumšzils fons",
    "liela violeta bumba lēni samazinās uz pelēka fona",
    "liela balta bumba lēni aug uz zilganzaļa fona",
    "liels zils kvadrāts, kas lēni virzās uz leju, uz melna fona",
    "liels rozā gredzens, kas lēni virzās uz augšu, uz melna fona"
  ]
};
