package quorate;

import java.io.IOException;
import java.net.ConnectException;
import java.net.NoRouteToHostException;
import java.net.UnknownHostException;
import okhttp3.HttpUrl;
import okhttp3.Interceptor;
import okhttp3.Request;
import okhttp3.Response;
import quorate.registry.v1.Endpoint;
import quorate.registry.v1.Instance;

/**
 * An interceptor for OkHttp. It sends the requests for the host with the name of a service, such as {@code
 * http://payments/charge}, to a picked instance, and tries up to two others if it cannot connect.
 */
public final class ServiceInterceptor implements Interceptor {
    private static final int CONNECT_ATTEMPTS = 3;

    private final Service service;

    /** Creates the interceptor of one service. A client can have several. */
    public ServiceInterceptor(Service service) {
        this.service = service;
    }

    @Override
    public Response intercept(Chain chain) throws IOException {
        Request request = chain.request();
        HttpUrl url = request.url();
        if (!url.host().equalsIgnoreCase(service.name) || url.port() != HttpUrl.defaultPort(url.scheme())) {
            return chain.proceed(request);
        }
        InstanceList list;
        try {
            list = service.callable(service.replica.get());
        } catch (QuorateException error) {
            throw new IOException(error.getMessage(), error);
        }
        for (int attempt = 1; ; attempt++) {
            Instance instance = list.preferred.pick();
            Endpoint endpoint = Service.endpointOf(instance, url.scheme());
            HttpUrl.Builder direct =
                    url.newBuilder().host(endpoint.getAddress()).port(endpoint.getPort());
            try {
                return chain.proceed(request.newBuilder().url(direct.build()).build());
            } catch (ConnectException | NoRouteToHostException | UnknownHostException error) {
                list = list.without(instance);
                if (attempt == CONNECT_ATTEMPTS || list.callable.isEmpty()) {
                    throw error;
                }
            }
        }
    }
}
