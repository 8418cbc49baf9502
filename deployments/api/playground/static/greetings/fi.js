export default {
  "lang": "fi",
  "dir": "ltr",
  "greeting": "Kerro, mitä pitäisi tapahtua.",
  "intro": "Tämä esittelymalli tuntee vain liikkuvia värillisiä kuvioita.",
  "ideas": [
    "video: suuri keltainen pallo liikkuu hitaasti ympyrää, musta tausta",
    "iso valkoinen pallo kasvaa hitaasti sinivihreällä taustalla",
    null,
    "iso sininen neliö, joka liikkuu hitaasti alaspäin, mustalla taustalla",
    "mustalla taustalla on iso pinkki rengas, joka liikkuu hitaasti ylöspäin",
    "iso violetti pallo kutistuu hitaasti harmaalla taustalla"
  ]
};
