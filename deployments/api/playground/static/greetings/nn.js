export default {
  "lang": "nn",
  "dir": "ltr",
  "greeting": "Sei kva som skal skje.",
  "intro": "Denne demomodellen kjenner berre farga former i rørsle.",
  "ideas": [
    "ein stor gul ball rører seg sakte i ein sirkel på ein svart bakgrunn",
    "stor kvit ball veks sakte, blågrøn bakgrunn",
    "ein stor oransje ball rører seg sakte mot høgre på ein marineblå bakgrunn",
    "stor blå firkant søkk langsamt, svart bakgrunn",
    "ein stor rosa ring som stig langsamt, svart bakgrunn",
    "stor lilla ball krympar sakte, grå bakgrunn"
  ]
};
