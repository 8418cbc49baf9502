export default {
  "lang": "nn",
  "dir": "ltr",
  "greeting": "Sei kva som skal skje.",
  "intro": "Denne demomodellen kjenner berre farga former i rørsle.",
  "ideas": [
    "ein stor oransje ball rører seg sakte mot høgre på ein marineblå bakgrunn",
    "stor lilla ball krympar sakte, grå bakgrunn",
    "stor kvit ball veks sakte, blågrøn bakgrunn",
    "stor blå firkant søkk langsamt, svart bakgrunn",
    "ein stor rosa ring som stig langsamt, svart bakgrunn"
  ]
};
