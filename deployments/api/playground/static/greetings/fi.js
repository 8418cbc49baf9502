export default {
  "lang": "fi",
  "dir": "ltr",
  "greeting": "Kerro, mitä pitäisi tapahtua.",
  "intro": "Tämä esittelymalli tuntee vain liikkuvia värillisiä kuvioita.",
  "ideas": [
    "iso keltainen pallo kiertää hitaasti ympyrää mustalla taustalla",
    "iso valkoinen pallo kasvaa hitaasti sinivihreällä taustalla",
    null,
    "iso sininen neliö liikkuu hitaasti vasemmalle mustalla taustalla",
    "iso vaaleanpunainen rengas liikkuu hitaasti ylöspäin mustalla taustalla",
    "iso violetti pallo kutistuu hitaasti harmaalla taustalla"
  ]
};
