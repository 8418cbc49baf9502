export default {
  "lang": "ny",
  "dir": "ltr",
  "greeting": "Nenani zimene ziyenera kuchitika.",
  "intro": "Chitsanzo chowonetsera ichi chimangodziwa mawonekedwe a mitundu yosiyanasiyana omwe akuyenda.",
  "ideas": [
    null,
    "vidiyo ya mpira waukulu woyera wokulirakulira pang'onopang'ono, chakumbuyo chabuluu chobiriwira",
    "mpira waukulu walalanje ukupita kumanja pang'onopang'ono, chakumbuyo chabuluu chakuda",
    null,
    null,
    "mpira waukulu wapepo ukucheperachepera pang'onopang'ono, chakumbuyo chotuwa"
  ]
};
