export default {
  "lang": "ku",
  "dir": "ltr",
  "greeting": "Bibêje divê çi bibe.",
  "intro": "Ev modela demo tenê şiklên rengîn ên ku dilivin nas dike.",
  "ideas": [
    "di vîdyoyê de topeke porteqalî û mezin hêdî hêdî diçe aliyê rastê li ser paşxaneyeke şînê tarî",
    "vîdyo: gogeke binefşî û mezin hêdî hêdî biçûktir dibe, paşxaneyeke gewr",
    "li ser paşxaneyeke şîn-kesk topeke spî û mezin hêdî mezintir dibe",
    "çargoşeyeke şîn û mezin ku hêdî dadikeve jêr, paşxaneyeke reş",
    "vîdyo: xelekeke pembe û mezin hêdî hêdî hildikişe jor, paşxaneyeke reş"
  ]
};
