// The row of filters above a table, for the operator's page and that of usage
import { html, useLayoutEffect, useState, words } from "./view.js";

/** Leave out the fields without a value. */
export const given = fields => Object.fromEntries(Object.entries(fields).filter(([, value]) => value));

/** Calls `apply` with the values when one has changed. A field with `options` is a menu. */
export function Filters({ fields, values, apply, children }) {
  const [typed, setTyped] = useState(values);
  useLayoutEffect(() => setTyped(values), [values]);
  const control = ({ name, label, options, type = "text", placeholder }) => {
    const shared = {
      id: `filter-${name}`,
      value: typed[name] ?? "",
      onInput: event => setTyped({ ...typed, [name]: event.target.value }),
      onChange: event => apply(given({ ...values, [name]: event.target.value.trim() })),
    };
    return html`
      <div key=${name}>
        <label for=${shared.id}>${label}</label>
        ${options
          ? html`
            <select ...${shared}>
              <option value="">Any</option>
              ${options.map(option => html`<option value=${option}>${words(option)}</option>`)}
            </select>`
          : html`<input type=${type} placeholder=${placeholder} spellcheck=${false} ...${shared} />`}
      </div>`;
  };
  return html`<div class="filters">${fields.map(control)}${children}</div>`;
}
