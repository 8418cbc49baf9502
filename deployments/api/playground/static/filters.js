// The row of filters above a table, for the operator's page and that of usage
import { Alert, faultAttributes, html, useLayoutEffect, useState, words } from "./view.js";

/** Leave out the fields without a value. */
export const given = fields => Object.fromEntries(Object.entries(fields).filter(([, value]) => value));

/** A message of the server, with the labels of the fields in the place of their names. */
function withLabels({ message, param }, fields) {
  const label = name => `“${fields.find(field => field.name === name)?.label ?? name}”`;
  return message.replace(new RegExp(`^${param}\\b`), label).replace(/(?<=than )since\b/, label);
}

/** Calls `apply` with the values when one has changed. A field with `options` is a menu.
 *
 * A `problem` marks its field, and stands below the row. */
export function Filters({ fields, values, apply, problem, children }) {
  const isAtField = fields.some(({ name }) => name === problem?.param);
  const [typed, setTyped] = useState(values);
  useLayoutEffect(() => setTyped(values), [values]);
  const control = ({ name, label, options, type = "text", placeholder }) => {
    const shared = {
      id: `filter-${name}`,
      ...faultAttributes(problem?.param === name, "filter-fault"),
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
  return html`
    <div class="filters">${fields.map(control)}${children}</div>
    <div id="filter-fault"><${Alert} problem=${isAtField ? { message: withLabels(problem, fields) } : problem} /></div>`;
}
