export default {
  "lang": "sc",
  "dir": "ltr",
  "greeting": "Nara ite depet capitare.",
  "intro": "Custu modellu de dimustratzione connoschet petzi formas coloradas in movimentu.",
  "ideas": [
    "una botza manna colore de aràngiu si movet a bellu a bellu a destra in unu isfundu biaitu iscuru",
    null,
    "in unu isfundu birde-biaitu, una botza manna bianca creschet a bellu a bellu",
    "unu cuadradu mannu blu chi falat a bellu a bellu, isfundu nieddu",
    "in unu isfundu nieddu, unu aneddu mannu rosa artziat a bellu a bellu"
  ]
};
