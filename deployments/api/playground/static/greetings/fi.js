export default {
  "lang": "fi",
  "dir": "ltr",
  "greeting": "Kerro, mitä pitäisi tapahtua.",
  "intro": "Tämä esittelymalli tuntee vain liikkuvia värillisiä kuvioita.",
  "ideas": [
    null,
    "iso violetti pallo kutistuu hitaasti harmaalla taustalla",
    "iso valkoinen pallo kasvaa hitaasti sinivihreällä taustalla",
    "iso sininen neliö, joka liikkuu hitaasti alaspäin, mustalla taustalla",
    "mustalla taustalla on iso pinkki rengas, joka liikkuu hitaasti ylöspäin"
  ]
};
