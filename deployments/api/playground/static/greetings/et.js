export default {
  "lang": "et",
  "dir": "ltr",
  "greeting": "Ütle, mis peaks juhtuma.",
  "intro": "See näidismudel tunneb ainult liikuvaid värvilisi kujundeid.",
  "ideas": [
    "suur kollane pall liigub aeglaselt ringiratast mustal taustal",
    "suur valge pall kasvab aeglaselt sinakasrohelisel taustal",
    null,
    "suur sinine ruut liigub aeglaselt vasakule mustal taustal",
    "suur roosa rõngas liigub aeglaselt üles mustal taustal",
    "suur lilla pall kahaneb aeglaselt hallil taustal"
  ]
};
