export default {
  "lang": "lt",
  "dir": "ltr",
  "greeting": "Pasakykite, kas turi įvykti.",
  "intro": "Šis demonstracinis modelis pažįsta tik judančias spalvotas figūras.",
  "ideas": [
    "didelis oranžinis kamuolys lėtai juda į dešinę tamsiai mėlyname fone",
    "pilkas fonas: didelis violetinis kamuolys lėtai mažėja",
    "didelis baltas kamuolys lėtai didėja melsvai žaliame fone",
    "juodame fone didelis mėlynas kvadratas lėtai leidžiasi",
    null
  ]
};
