export default {
  "lang": "co",
  "dir": "ltr",
  "greeting": "Dite ciò chì deve accade.",
  "intro": "Stu mudellu di dimustrazione cunnosce solu forme culurite in muvimentu.",
  "ideas": [
    "una palla ghjalla grande si move pianu pianu in cerchju nantu à un fondu neru",
    "una palla bianca grande cresce pianu pianu nantu à un fondu verde turchinu",
    null,
    null,
    "anellu rosa grande colla lentamente, fondu neru",
    "una palla viola grande diventa più chjuca pianu pianu nantu à un fondu grisgiu"
  ]
};
