export default {
  "lang": "bs",
  "dir": "ltr",
  "greeting": "Recite šta treba da se desi.",
  "intro": "Ovaj demo-model poznaje samo obojene oblike u pokretu.",
  "ideas": [
    "velika žuta lopta polako kruži na crnoj pozadini",
    "tamnotirkizna pozadina: velika bijela kugla se sporo povećava",
    "kratki video: velika narandžasta kugla se polako pomjera udesno, tamnoplava pozadina",
    "veliki plavi kvadrat se polako kreće prema dolje na crnoj pozadini",
    "veliki ružičasti prsten se sporo diže na crnoj pozadini",
    "velika ljubičasta lopta se polako smanjuje na sivoj pozadini"
  ]
};
