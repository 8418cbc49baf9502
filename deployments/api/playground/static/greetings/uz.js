export default {
  "lang": "uz",
  "dir": "ltr",
  "greeting": "Nima sodir boʻlishi kerakligini ayting.",
  "intro": "Bu namoyish modeli faqat harakatlanuvchi rangli shakllarni taniydi.",
  "ideas": [
    "katta sariq shar sekin doira boʻylab harakatlanmoqda, qora fonda",
    "katta oq shar sekin kattalashmoqda, koʻkish yashil fonda",
    null,
    "katta koʻk kvadrat sekin chapga ketmoqda, qora fonda",
    "katta pushti halqa sekin yuqoriga chiqmoqda, qora fonda",
    "katta binafsharang shar sekin kichraymoqda, kulrang fonda"
  ]
};
