export default {
  "lang": "nl",
  "dir": "ltr",
  "greeting": "Zeg wat er moet gebeuren.",
  "intro": "Dit demomodel kent alleen gekleurde vormen in beweging.",
  "ideas": [
    "een grote oranje bal beweegt traag naar rechts op een marineblauwe achtergrond",
    "grote paarse bol krimpt traag, grijze achtergrond",
    "een grote witte bal wordt langzaam groter op een blauwgroene achtergrond",
    "op een zwarte achtergrond: een groot blauw vierkant daalt langzaam",
    "een grote roze ring beweegt langzaam omhoog op een zwarte achtergrond"
  ]
};
