export default {
  "lang": "et",
  "dir": "ltr",
  "greeting": "Ütle, mis peaks juhtuma.",
  "intro": "See näidismudel tunneb ainult liikuvaid värvilisi kujundeid.",
  "ideas": [
    "video: suur kollane pall tiirleb aeglaselt, must taust",
    "suur valge pall kasvab aeglaselt sinakasrohelisel taustal",
    "tumesinine taust: suur oranž pall liigub aeglaselt paremale",
    "suur sinine ruut liigub aeglaselt alla mustal taustal",
    "video: suur roosa rõngas tõuseb aeglaselt, must taust",
    "suur lilla pall kahaneb aeglaselt hallil taustal"
  ]
};
