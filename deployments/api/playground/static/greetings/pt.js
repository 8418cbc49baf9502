export default {
  "lang": "pt",
  "dir": "ltr",
  "greeting": "Diga o que deve acontecer.",
  "intro": "Este modelo de demonstração só conhece formas coloridas em movimento.",
  "ideas": [
    "em fundo azul marinho, uma bola alaranjada grande vai devagar para a direita",
    "em fundo cinza, uma bola violeta grande encolhe devagar",
    "uma bola branca grande cresce lentamente sobre um fundo verde-azulado",
    "sobre um fundo preto, um quadrado grande de cor azul desce devagar",
    "uma argola rosa grande que sobe devagar, fundo preto"
  ]
};
