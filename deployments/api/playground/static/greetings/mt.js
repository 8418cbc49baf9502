export default {
  "lang": "mt",
  "dir": "ltr",
  "greeting": "Għid x'għandu jiġri.",
  "intro": "Dan il-mudell ta' dimostrazzjoni jagħraf biss forom ikkuluriti li jiċċaqalqu.",
  "ideas": [
    null,
    "ballun kbir vjola qed jiċkien bil-mod fuq sfond griż",
    "ballun kbir abjad qed jikber bil-mod fuq sfond blu fl-aħdar",
    "kwadrat kbir blu qed jinżel bil-mod fuq sfond iswed",
    "ċurkett kbir roża qed jitla' bil-mod fuq sfond iswed"
  ]
};
