//! Connects a generated gRPC service trait to the handlers of a service.

/// Implements each listed method of a service trait by calling the inherent `async fn` of that name.
///
/// `#[async_trait]` would do the same, but it builds each future under a `where` clause. rustc then
/// cannot use its global cache, and proves for every handler anew that the whole node is `Send`.
/// Here a nested function without such a clause builds the future.
macro_rules! handlers {
    ($service:ty: $($method:ident($request:ty) -> $response:ty;)*) => {
        $(
            fn $method<'service, 'call>(
                &'service self,
                request: tonic::Request<$request>,
            ) -> futures::future::BoxFuture<'call, tonic::Result<tonic::Response<$response>>>
            where
                'service: 'call,
                Self: 'call,
            {
                fn boxed(
                    service: &$service,
                    request: tonic::Request<$request>,
                ) -> futures::future::BoxFuture<'_, tonic::Result<tonic::Response<$response>>> {
                    Box::pin(<$service>::$method(service, request))
                }
                boxed(self, request)
            }
        )*
    };
}

pub(crate) use handlers;
