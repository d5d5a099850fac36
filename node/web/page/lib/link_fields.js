/** @file Reads the fragment of a table's link. */

/** The length of the invite's secret. Text after a link can add more hexadecimal digits. */
export const INVITE_CHARS = 32;

/** Percent-encoded white space, quotation marks, angle brackets and anything that is not ASCII. */
const INSERTED = /%(?:0[9AD]|2[02]|3[CE]|60|[89A-F][\dA-F])/gi;
/** In quoted-printable (RFC 2045), a character that is not ASCII, "=", or a soft line break. */
const QUOTED = /=[C-F][\dA-F](?:=[89AB][\dA-F])+|=(?:3D)?/g;
const FIELD = /^(?:amp;)*(?:(relay)(?:%3D)?(.*)|(node|secret|invite)(?:%(?:25)?3D)?([\da-f]*))/;

/**
 * Return the fields of a link that a phone uses, without what mail programs and messengers add.
 *
 * No value contains "=", so all are dropped, and the known names tell where the values begin.
 *
 * @param {string} fragment As the browser reports it: percent-encoded, and without line breaks.
 */
export function linkFields(fragment) {
  let text = fragment;
  // If the whole fragment was percent-encoded once or twice, so are the "&" between its fields.
  for (let pass = 0; pass < 2 && /%(25)?26relay%/.test(text); pass++)
    text = text.replace(/%(25|26|3B|3D)/gi, (code) => decodeURIComponent(code));
  const fields = text.replace(INSERTED, "").replace(QUOTED, "").split("&");
  const found = fields.map((field) => FIELD.exec(field)?.slice(1).filter(Boolean).join("="));
  return new URLSearchParams(found.join("&"));
}
