export default {
  "lang": "sl",
  "dir": "ltr",
  "greeting": "Povejte, kaj naj se zgodi.",
  "intro": "Ta predstavitveni model pozna samo barvne oblike v gibanju.",
  "ideas": [
    "velika oranžna žoga se počasi premika v desno na temno modrem ozadju",
    "velika vijolična žoga se počasi manjša na sivem ozadju",
    "velika bela žoga počasi raste na modrozelenem ozadju",
    "na črnem ozadju je velik moder kvadrat, ki se počasi spušča",
    "velik roza obroč se počasi premika navzgor na črnem ozadju"
  ]
};
