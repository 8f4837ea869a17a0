// The client that requests certificates from the host's issuer (its intermediate certificate authority).

import Identity
import NIOCore
import Primitives

package enum IssuerClientError: Error, Equatable, Sendable, CustomStringConvertible {
    /// The issuer refused the request. The reason is meant for the user.
    case refused(String)
    /// No response arrived in time. The text describes the last error.
    case unanswered(String)
    /// The response is malformed or doesn't match the request.
    case malformed(String)

    package var description: String {
        switch self {
        case .refused(let reason): reason
        case .unanswered(let problem):
            "no certificate from this host's issuer: \(problem); see `mesh check`"
        case .malformed(let problem): "invalid response from the issuer: \(problem)"
        }
    }
}

/// Sends certificate requests to one issuer. Must be used on a single event loop.
package final class IssuerClient {
    package typealias Completion = (Result<IssuedCertificate, IssuerClientError>) -> Void

    private let path: String
    private let eventLoop: any EventLoop
    private var exchanges: [ObjectIdentifier: PendingCertificateRequest] = [:]

    /// Creates a client for the issuer's Unix socket.
    ///
    /// - Parameter path: the socket's path, `MeshPaths.issuerSocket`.
    package init(path: String, eventLoop: any EventLoop) {
        self.path = path
        self.eventLoop = eventLoop
    }

    /// Requests a certificate, and retries until a response arrives or `timeout` expires, because the node may be starting or
    /// restarting.
    ///
    /// - Parameters:
    ///   - key: the key pair of the request's signing key.
    ///   - completion: called once on the event loop, but never after `close`.
    package func request(
        _ request: IssuerRequest, signedBy key: SigningKeyPair, timeout: TimeAmount = .seconds(10),
        completion: @escaping Completion
    ) {
        let exchange = PendingCertificateRequest(path: path, request: request, key: key, eventLoop: eventLoop)
        exchanges[ObjectIdentifier(exchange)] = exchange
        exchange.start(timeout: timeout) { [unowned exchange] result in
            self.exchanges[ObjectIdentifier(exchange)] = nil
            completion(result)
        }
    }

    package func close() {
        for exchange in exchanges.values { exchange.cancel() }
        exchanges.removeAll()
    }
}

/// A single certificate request, and the connection on which its response is awaited.
private final class PendingCertificateRequest {
    private let request: IssuerRequest
    private let signed: [UInt8]
    private let eventLoop: any EventLoop
    private var socket: ReconnectingFrameSocket!
    private var timer: Scheduled<Void>?
    private var completion: IssuerClient.Completion?
    private var problem = "no response"

    init(path: String, request: IssuerRequest, key: SigningKeyPair, eventLoop: any EventLoop) {
        self.request = request
        self.eventLoop = eventLoop
        signed = request.signed(by: key)
        socket = ReconnectingFrameSocket(path: path, eventLoop: eventLoop, delayMaximum: .milliseconds(100)) {
            [unowned self] in handle($0)
        }
    }

    func start(timeout: TimeAmount, _ completion: @escaping IssuerClient.Completion) {
        self.completion = completion
        timer = eventLoop.assumeIsolated().scheduleTask(in: timeout) {
            self.finish(.failure(.unanswered(self.problem)))
        }
        socket.start()
    }

    func cancel() {
        completion = nil
        timer?.cancel()
        socket.close()
    }

    private func handle(_ event: ReconnectingFrameSocket.Event) {
        switch event {
        case .connected: socket.send(signed)
        case .disconnected(let reason): problem = reason
        case .frame(let body): finish(parseResponse(body))
        }
    }

    private func parseResponse(_ body: [UInt8]) -> Result<IssuedCertificate, IssuerClientError> {
        switch Result(catching: { () throws(IssuerMessageError) in try IssuerResponse(canonical: body) }) {
        case .failure(let error): return .failure(.malformed("\(error)"))
        case .success(.refused(let reason)): return .failure(.refused(reason))
        case .success(.issued(let issued)):
            let leaf = issued.chain.leaf.contents
            guard leaf.instance == request.instance, leaf.staticKey == request.staticKey,
                leaf.signingKey == request.signingKey, leaf.subject == request.subject
            else { return .failure(.malformed("the certificate doesn't match the request")) }
            return .success(issued)
        }
    }

    private func finish(_ result: Result<IssuedCertificate, IssuerClientError>) {
        let completion = completion
        cancel()
        completion?(result)
    }
}
