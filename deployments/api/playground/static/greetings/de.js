export default {
  "lang": "de",
  "dir": "ltr",
  "greeting": "Sag, was passieren soll.",
  "intro": "Dieses Demomodell kennt farbige Formen in Bewegung und sonst nichts.",
  "ideas": [
    "ein großer orangefarbener Ball bewegt sich langsam nach rechts auf dunkelblauem Hintergrund",
    "ein großer lila Ball schrumpft langsam auf grauem Hintergrund",
    "ein großer weißer Ball wächst langsam auf blaugrünem Hintergrund",
    "großes blaues Quadrat, langsam nach unten sinkend, schwarzer Hintergrund",
    "ein großer rosa Ring bewegt sich langsam nach oben auf schwarzem Hintergrund"
  ]
};
