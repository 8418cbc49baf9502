export default {
  "lang": "et",
  "dir": "ltr",
  "greeting": "Ütle, mis peaks juhtuma.",
  "intro": "See näidismudel tunneb ainult liikuvaid värvilisi kujundeid.",
  "ideas": [
    "tumesinine taust: suur oranž pall liigub aeglaselt paremale",
    "suur lilla pall kahaneb aeglaselt hallil taustal",
    "suur valge pall kasvab aeglaselt sinakasrohelisel taustal",
    "suur sinine ruut liigub aeglaselt alla mustal taustal",
    "video: suur roosa rõngas tõuseb aeglaselt, must taust"
  ]
};
