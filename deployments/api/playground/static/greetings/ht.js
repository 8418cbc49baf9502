export default {
  "lang": "ht",
  "dir": "ltr",
  "greeting": "Di kisa ki dwe pase.",
  "intro": "Modèl demonstrasyon sa a konnen sèlman fòm ki gen koulè k ap bouje.",
  "ideas": [
    "gwo balon zoranj, ap ale sou bò dwat dousman, fon ble maren",
    "yon gwo balon mov k ap vin pi piti tou dousman, fon gri",
    "yon gwo boul blan ap grandi dousman sou yon fon ble vèt",
    "yon gwo kare ble ap desann dousman sou yon fon nwa",
    "yon gwo bag woz k ap monte dousman, fon nwa"
  ]
};
