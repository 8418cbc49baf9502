export default {
  "lang": "ro",
  "dir": "ltr",
  "greeting": "Spune ce trebuie să se întâmple.",
  "intro": "Acest model demonstrativ cunoaște doar forme colorate în mișcare.",
  "ideas": [
    "o minge galbenă mare se mișcă încet în cerc pe un fundal negru",
    "o sferă albă mare care se mărește încet pe un fundal verde-albăstrui",
    "o minge portocalie mare se mișcă încet spre dreapta pe un fundal bleumarin",
    "pe un fundal negru, un pătrat albastru mare se deplasează încet în jos",
    null,
    "o sferă violetă mare care se micșorează încet pe un fundal gri"
  ]
};
