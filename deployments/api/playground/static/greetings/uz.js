export default {
  "lang": "uz",
  "dir": "ltr",
  "greeting": "Nima sodir boʻlishi kerakligini ayting.",
  "intro": "Bu namoyish modeli faqat harakatlanuvchi rangli shakllarni taniydi.",
  "ideas": [
    "katta apelsinrang shar sekin oʻngga harakatlanmoqda, toʻq koʻk fonda",
    "katta binafsharang koptok asta-sekin kichraymoqda, kulrang fonda",
    "ko'kish yashil fonda katta oq koptok sekin kattalashmoqda",
    "qora fonda katta ko'k kvadrat sekin pastga tushmoqda",
    "katta pushti halqa sekin yuqoriga chiqmoqda, qora fonda"
  ]
};
