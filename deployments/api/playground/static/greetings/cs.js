export default {
  "lang": "cs",
  "dir": "ltr",
  "greeting": "Řekněte, co se má stát.",
  "intro": "Tento ukázkový model zná jen barevné tvary v pohybu.",
  "ideas": [
    "velký oranžový míč se pomalu pohybuje doprava na tmavě modrém pozadí",
    "velký fialový míč se pomalu zmenšuje na šedém pozadí",
    "velký bílý míč pomalu roste na modrozeleném pozadí",
    "velký modrý čtverec se pomalu pohybuje dolů na černém pozadí",
    "velký růžový prstenec se pomalu pohybuje nahoru na černém pozadí"
  ]
};
