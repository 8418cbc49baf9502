export default {
  "lang": "co",
  "dir": "ltr",
  "greeting": "Dite ciò chì deve accade.",
  "intro": "Stu mudellu di dimustrazione cunnosce solu forme culurite in muvimentu.",
  "ideas": [
    null,
    "una palla viola grande diventa più chjuca pianu pianu nantu à un fondu grisgiu",
    "una palla bianca grande cresce pianu pianu nantu à un fondu verde turchinu",
    null,
    "anellu rosa grande colla lentamente, fondu neru"
  ]
};
