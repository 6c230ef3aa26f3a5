import { Stream } from "node:stream";
import type { Dispatcher } from "undici";
import { addressOf, type InstanceList } from "./pick.js";

/** The number of instances that a request tries if it cannot connect. */
const CONNECT_ATTEMPTS = 3;

/** Sends the requests for the host `service` to its instances. */
export function interceptor(
  service: string,
  callable: () => Promise<InstanceList>,
): Dispatcher.DispatcherComposeInterceptor {
  return (dispatch) => (options, handler) => {
    const url = URL.parse(String(options.origin));
    if (url?.host !== service.toLowerCase()) {
      return dispatch(options, handler);
    }
    const send = (list: InstanceList, attempt: number): void => {
      const instance = list.preferred.pick();
      const origin = `${url.protocol}//${addressOf(instance, url.protocol.slice(0, -1))}`;
      // A failure destroys a stream, also before its first byte.
      const mayRetry = attempt < CONNECT_ATTEMPTS && list.callable.length > 1 && !(options.body instanceof Stream);
      const retry = (): void => send(list.without(instance), attempt + 1);
      dispatch({ ...options, origin }, mayRetry ? retryUnsent(handler, retry) : handler);
    };
    callable()
      .then((list) => send(list, 1))
      // As in undici, a request that has not started has no controller.
      .catch((error) => handler.onResponseError?.(null as never, error));
    return true;
  };
}

/** Returns a handler that calls `retry` in place of reporting an error, as long as nothing was sent. */
function retryUnsent(handler: Dispatcher.DispatchHandler, retry: () => void): Dispatcher.DispatchHandler {
  let hasStarted = false;
  return {
    onRequestStart: (...values) => {
      hasStarted = true;
      handler.onRequestStart?.(...values);
    },
    onResponseError: (...values) => (hasStarted ? handler.onResponseError?.(...values) : retry()),
    onRequestUpgrade: handler.onRequestUpgrade?.bind(handler),
    onRequestSent: handler.onRequestSent?.bind(handler),
    onBodySent: handler.onBodySent?.bind(handler),
    onResponseStarted: handler.onResponseStarted?.bind(handler),
    onResponseStart: handler.onResponseStart?.bind(handler),
    onResponseData: handler.onResponseData?.bind(handler),
    onResponseEnd: handler.onResponseEnd?.bind(handler),
  };
}
