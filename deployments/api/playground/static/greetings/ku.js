export default {
  "lang": "ku",
  "dir": "ltr",
  "greeting": "Bibêje divê çi bibe.",
  "intro": "Ev modela demo tenê şiklên rengîn ên ku dilivin nas dike.",
  "ideas": [
    "topeke zer û mezin li ser paşxaneyeke reş hêdî di çemberekê de digere",
    "li ser paşxaneyeke şîn-kesk topeke spî û mezin hêdî mezintir dibe",
    "di vîdyoyê de topeke porteqalî û mezin hêdî hêdî diçe aliyê rastê li ser paşxaneyeke şînê tarî",
    "çargoşeyeke şîn û mezin ku hêdî dadikeve jêr, paşxaneyeke reş",
    "vîdyo: xelekeke pembe û mezin hêdî hêdî hildikişe jor, paşxaneyeke reş",
    "vîdyo: gogeke binefşî û mezin hêdî hêdî biçûktir dibe, paşxaneyeke gewr"
  ]
};
