package quorate;

import java.io.IOException;
import java.net.ConnectException;
import java.net.NoRouteToHostException;
import java.net.UnknownHostException;
import okhttp3.HttpUrl;
import okhttp3.Interceptor;
import okhttp3.MediaType;
import okhttp3.Request;
import okhttp3.RequestBody;
import okhttp3.Response;
import okio.BufferedSink;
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
        TrackedBody body = request.body() == null ? null : new TrackedBody(request.body());
        Request.Builder direct = request.newBuilder().method(request.method(), body);
        for (int attempt = 1; ; attempt++) {
            Instance instance = list.preferred.pick();
            Endpoint endpoint = Service.endpointOf(instance, url.scheme());
            direct.url(url.newBuilder()
                    .host(endpoint.getAddress())
                    .port(endpoint.getPort())
                    .build());
            try {
                return chain.proceed(direct.build());
            } catch (ConnectException | NoRouteToHostException | UnknownHostException error) {
                list = list.without(instance.getId());
                if (attempt == CONNECT_ATTEMPTS || list.callable.isEmpty() || (body != null && body.isSent)) {
                    throw error;
                }
            }
        }
    }

    /** OkHttp connects again after an instance has crashed during a request, and then reports only that failure. */
    private static final class TrackedBody extends RequestBody {
        private final RequestBody body;
        private volatile boolean isSent;

        TrackedBody(RequestBody body) {
            this.body = body;
        }

        @Override
        public MediaType contentType() {
            return body.contentType();
        }

        @Override
        public long contentLength() throws IOException {
            return body.contentLength();
        }

        @Override
        public boolean isOneShot() {
            return body.isOneShot();
        }

        @Override
        public boolean isDuplex() {
            return body.isDuplex();
        }

        @Override
        public void writeTo(BufferedSink sink) throws IOException {
            isSent = true;
            body.writeTo(sink);
        }
    }
}
