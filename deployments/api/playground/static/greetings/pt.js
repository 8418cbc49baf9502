export default {
  "lang": "pt",
  "dir": "ltr",
  "greeting": "Diga o que deve acontecer.",
  "intro": "Este modelo de demonstração só conhece formas coloridas em movimento.",
  "ideas": [
    "uma bola amarela grande se move lentamente em círculos sobre um fundo preto",
    "uma bola branca grande cresce lentamente sobre um fundo verde-azulado",
    "em fundo azul marinho, uma bola alaranjada grande vai devagar para a direita",
    "sobre um fundo preto, um quadrado grande de cor azul desce devagar",
    "uma argola rosa grande que sobe devagar, fundo preto",
    "em fundo cinza, uma bola violeta grande encolhe devagar"
  ]
};
