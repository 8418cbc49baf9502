export default {
  "lang": "fy",
  "dir": "ltr",
  "greeting": "Sis wat der barre moat.",
  "intro": "Dit demomodel kent allinnich kleurde foarmen yn beweging.",
  "ideas": [
    "grutte oranje bol giet stadich nei rjochts, marineblauwe eftergrûn",
    "in grutte pearze bal dy't stadich lytser wurdt, grize eftergrûn",
    "in grutte wite bal wurdt stadich grutter op in blaugriene eftergrûn",
    "in grut blau fjouwerkant giet stadich omleech op in swarte eftergrûn",
    "in grutte rôze ring giet stadich omheech op in swarte eftergrûn"
  ]
};
