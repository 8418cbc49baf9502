export default {
  "lang": "vi",
  "dir": "ltr",
  "greeting": "Hãy nói điều bạn muốn xảy ra.",
  "intro": "Mô hình minh họa này chỉ biết các hình màu đang chuyển động.",
  "ideas": [
    "quả bóng lớn màu cam, đi sang phải với tốc độ chậm, nền màu xanh navy",
    "một quả cầu to màu tím đang chậm rãi nhỏ lại, nền màu xám",
    "một quả bóng lớn màu trắng đang chậm rãi to ra, nền màu xanh mòng két",
    "trên nền màu đen, một hình vuông to màu xanh dương đang chậm rãi đi xuống",
    null
  ]
};
