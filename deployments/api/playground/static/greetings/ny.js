export default {
  "lang": "ny",
  "dir": "ltr",
  "greeting": "Nenani zimene ziyenera kuchitika.",
  "intro": "Chitsanzo chowonetsera ichi chimangodziwa mawonekedwe a mitundu yosiyanasiyana omwe akuyenda.",
  "ideas": [
    "mpira waukulu walalanje ukupita kumanja pang'onopang'ono, chakumbuyo chabuluu chakuda",
    "mpira waukulu wapepo ukucheperachepera pang'onopang'ono, chakumbuyo chotuwa",
    "vidiyo ya mpira waukulu woyera wokulirakulira pang'onopang'ono, chakumbuyo chabuluu chobiriwira",
    null,
    null
  ]
};
