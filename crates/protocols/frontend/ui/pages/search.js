// The results of the search.

import { namespace } from "../api.js";
import { matcher } from "../catalog/catalog.js";
import { useCatalog } from "../catalog/client.js";
import { mayRead } from "../data/access.js";
import { useServices } from "../data/services.js";
import { card, empty, forbidden, heading, loaded, userText } from "../view/components.js";
import { count } from "../view/format.js";
import { instanceTable } from "../view/instances.js";
import { param } from "../view/route.js";
import { omissions } from "./hosts.js";
import { serviceTable } from "./services.js";

/** More services would push the instances out of sight. */
const SERVICES_MAX = 5;

export function searchPage() {
  if (!mayRead(null))
    return [heading("Search", ""), card("Instances", null, forbidden("the services of this namespace", "read"))];
  const text = param("q").trim();
  const [resource, matches] = [useCatalog({ kind: "search", text }), matcher(text)];
  const services = (useServices().data?.services ?? []).filter(({ name }) => matches(name.toLowerCase()));
  const hint =
    "The search finds names, ids, addresses, versions, zones, owners, tags, origins and metadata, such as zone=north, tag=blue or team=shop. All words must match.";
  const content = loaded(resource, ({ instances, total }) => [
    total
      ? instanceTable(
          instances.map((instance) => ({ instance })),
          { order: "" },
        )
      : empty("No instance matches", hint),
    omissions(instances.length, total),
  ]);
  const { data } = resource;
  const shown = services.sort((one, other) => one.name.length - other.name.length).slice(0, SERVICES_MAX);
  return [
    heading(
      "Search",
      data && userText(`${count(data.total, "instance")} in ${namespace()}${data.text && ` for “${data.text}”`}`),
    ),
    text &&
      shown.length > 0 &&
      card(
        "Services",
        shown.length < services.length && `${shown.length} of ${count(services.length, "service")}`,
        serviceTable(shown, "services-", ""),
      ),
    card("Instances", null, content),
  ];
}
