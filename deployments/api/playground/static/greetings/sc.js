export default {
  "lang": "sc",
  "dir": "ltr",
  "greeting": "Nara ite depet capitare.",
  "intro": "Custu modellu de dimustratzione connoschet petzi formas coloradas in movimentu.",
  "ideas": [
    "una botza manna groga si movet a bellu a bellu in tundu in unu isfundu nieddu",
    "una botza manna bianca creschet a bellu a bellu in unu isfundu birde-biaitu",
    "una botza manna colore de aràngiu si movet a bellu a bellu a destra in unu isfundu biaitu iscuru",
    "unu cuadradu mannu biaitu si movet a bellu a bellu a manca in unu isfundu nieddu",
    "unu aneddu mannu rosa si movet a bellu a bellu in artu in unu isfundu nieddu",
    null
  ]
};
