export default {
  "lang": "ro",
  "dir": "ltr",
  "greeting": "Spune ce trebuie să se întâmple.",
  "intro": "Acest model demonstrativ cunoaște doar forme colorate în mișcare.",
  "ideas": [
    "o minge portocalie mare se mișcă încet spre dreapta pe un fundal bleumarin",
    "o sferă violetă mare care se micșorează încet pe un fundal gri",
    "o sferă albă mare care se mărește încet pe un fundal verde-albăstrui",
    "pe un fundal negru, un pătrat albastru mare se deplasează încet în jos",
    null
  ]
};
