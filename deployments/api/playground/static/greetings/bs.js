export default {
  "lang": "bs",
  "dir": "ltr",
  "greeting": "Recite šta treba da se desi.",
  "intro": "Ovaj demo-model poznaje samo obojene oblike u pokretu.",
  "ideas": [
    "kratki video: velika narandžasta kugla se polako pomjera udesno, tamnoplava pozadina",
    "velika ljubičasta lopta se polako smanjuje na sivoj pozadini",
    "tamnotirkizna pozadina: velika bijela kugla se sporo povećava",
    "veliki plavi kvadrat se polako kreće prema dolje na crnoj pozadini",
    "veliki ružičasti prsten se sporo diže na crnoj pozadini"
  ]
};
