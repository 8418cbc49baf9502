export default {
  "lang": "da",
  "dir": "ltr",
  "greeting": "Fortæl, hvad der skal ske.",
  "intro": "Denne demomodel kender kun farvede figurer i bevægelse.",
  "ideas": [
    "en stor orange bold bevæger sig langsomt mod højre på en marineblå baggrund",
    "stor lilla kugle skrumper langsomt, grå baggrund",
    "stor hvid kugle vokser langsomt, petroleumsblå baggrund",
    "stor blå firkant synker langsomt, sort baggrund",
    "en stor lyserød ring bevæger sig langsomt opad på en sort baggrund"
  ]
};
