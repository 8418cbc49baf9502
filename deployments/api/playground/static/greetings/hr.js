export default {
  "lang": "hr",
  "dir": "ltr",
  "greeting": "Recite što se treba dogoditi.",
  "intro": "Ovaj demo-model poznaje samo obojene oblike u pokretu.",
  "ideas": [
    "velika narančasta lopta se sporo kreće udesno na tamnoplavoj pozadini",
    "velika ljubičasta lopta se polako smanjuje na sivoj pozadini",
    "tamnotirkizna pozadina: velika bijela kugla se sporo povećava",
    "veliki plavi kvadrat se polako kreće prema dolje na crnoj pozadini",
    "veliki ružičasti prsten se sporo diže na crnoj pozadini"
  ]
};
