// Pictures that people give. The server reads more formats than browsers do
export const PICTURE_TYPES = "image/png,image/jpeg,image/webp,image/avif,image/gif,image/heic,image/heif,.heic,.heif";
const SMALL_WIDTH = 1024;
const smallCopies = new WeakMap();

/** "image", "video" or "audio". Some systems know no type for HEIC. */
export const mediumOf = ({ name, type }) => (/\.hei[cf]$/i.test(name) ? "image" : type.split("/")[0]);

/** A small picture of the same proportions; the file itself if the browser cannot make one. */
export function smallCopy(file) {
  if (mediumOf(file) !== "image") return file;
  if (!smallCopies.has(file)) smallCopies.set(file, shrink(file).catch(() => file));
  return smallCopies.get(file);
}

async function shrink(file) {
  const picture = await createImageBitmap(file);
  const canvas = new OffscreenCanvas(SMALL_WIDTH, Math.round((SMALL_WIDTH * picture.height) / picture.width));
  canvas.getContext("2d").drawImage(picture, 0, 0, canvas.width, canvas.height);
  picture.close();
  return new File([await canvas.convertToBlob({ type: "image/jpeg" })], file.name, { type: "image/jpeg" });
}
