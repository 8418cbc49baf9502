export default {
  "lang": "lt",
  "dir": "ltr",
  "greeting": "Pasakykite, kas turi įvykti.",
  "intro": "Šis demonstracinis modelis pažįsta tik judančias spalvotas figūras.",
  "ideas": [
    "juodame fone didelis geltonas kamuolys lėtai juda ratu",
    "didelis baltas kamuolys lėtai didėja melsvai žaliame fone",
    "didelis oranžinis kamuolys lėtai juda į dešinę tamsiai mėlyname fone",
    "juodame fone didelis mėlynas kvadratas lėtai leidžiasi",
    null,
    "pilkas fonas: didelis violetinis kamuolys lėtai mažėja"
  ]
};
