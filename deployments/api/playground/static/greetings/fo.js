export default {
  "lang": "fo",
  "dir": "ltr",
  "greeting": "Sig, hvat ið skal henda.",
  "intro": "Hetta demomodellið kennir bara litaðar formar í rørslu.",
  "ideas": [
    "ein stórur appilsingulur bóltur flytur seg spakuliga til høgru á myrkabláari bakgrund",
    "ein stórur lilla bóltur minkar spakuliga á gráari bakgrund",
    "ein stórur hvítur bóltur veksur spakuliga á blágrønari bakgrund",
    "ein stórur bláur fýrkantur flytur seg spakuliga niðureftir á svartari bakgrund",
    "ein stórur ljósareyður ringur flytur seg spakuliga uppeftir á svartari bakgrund"
  ]
};
