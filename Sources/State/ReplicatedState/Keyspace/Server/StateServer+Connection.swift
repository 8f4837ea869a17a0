// Commands about the connection itself (networking.c, acl.c).

import Primitives

extension StateServer {
    // MARK: HELLO

    mutating func executeHELLO() throws(RedisError) {
        let arguments = keyspace.arguments
        var version = current.version
        if arguments.count > 1 {
            guard let number = arguments[1].integer else {
                throw RedisError("Protocol version is not an integer or out of range")
            }
            guard number == 2 || number == 3 else {
                throw RedisError(coded: "NOPROTO unsupported protocol version")
            }
            version = UInt8(number)
        }
        var position = 2
        while position < arguments.count {
            let left = arguments.count - 1 - position
            if arguments[position].equalsKeyword("auth"), left >= 2 {
                try authenticate(user: arguments[position + 1], password: arguments[position + 2])
                position += 3
            } else if arguments[position].equalsKeyword("setname"), left >= 1 {
                try setCurrentClientName(arguments[position + 1])
                position += 2
            } else {
                throw RedisError("Syntax error in HELLO option '", arguments[position], "'")
            }
        }
        guard current.isAuthenticated else {
            throw RedisError(
                coded: "NOAUTH HELLO must be called with the client already authenticated, otherwise the "
                    + "HELLO AUTH <user> <pass> option can be used to authenticate the client and select "
                    + "the RESP protocol version at the same time")
        }
        current.version = version
        keyspace.reply.version = version
        writeHelloReply(version)
    }

    private mutating func writeHelloReply(_ version: UInt8) {
        keyspace.reply.writeMapHeader(7)
        keyspace.reply.writeBulk("server")
        keyspace.reply.writeBulk("redis")
        keyspace.reply.writeBulk("version")
        keyspace.reply.writeBulk(StateServer.redisVersion)
        keyspace.reply.writeBulk("proto")
        keyspace.reply.writeInteger(Int(version))
        keyspace.reply.writeBulk("id")
        keyspace.reply.writeInteger(Int(current.id.number))
        for (key, value) in [("mode", "standalone"), ("role", "master")] {
            keyspace.reply.writeBulk(key)
            keyspace.reply.writeBulk(value)
        }
        keyspace.reply.writeBulk("modules")
        keyspace.reply.writeEmptyArray()
    }

    /// The Redis version that this server emulates. Clients use it to choose which commands to send.
    static let redisVersion = "7.0.15"

    // MARK: PING, ECHO, SELECT and other simple commands

    mutating func executePING() throws(RedisError) {
        guard keyspace.arguments.count <= 2 else { throw .wrongArgumentCount("ping") }
        let message = keyspace.arguments.count == 2 ? keyspace.arguments[1] : nil
        if current.subscriptions > 0, current.version == 2 {
            keyspace.reply.writeArrayHeader(2)
            keyspace.reply.writeBulk("pong")
            return keyspace.reply.writeBulk(message ?? .empty)
        }
        if let message { keyspace.reply.writeBulk(message) } else { keyspace.reply.writeRaw("+PONG\r\n") }
    }

    mutating func executeECHO() { keyspace.reply.writeBulk(keyspace.arguments[1]) }

    mutating func executeQUIT() {
        keyspace.reply.writeOK()
        current.isClosing = true
    }

    mutating func executeSELECT() throws(RedisError) {
        let database = try keyspace.databaseArgument(1)
        current.database = database
        keyspace.selected = database
        keyspace.reply.writeOK()
    }

    /// Implements RESET, which returns the connection to its initial state.
    mutating func resetConnection() {
        let client = current
        endTransaction(client)
        stopTracking(client)
        stopMonitor(client)
        for channel in client.channels { removeSubscriber(client, from: channel, isPattern: false) }
        for pattern in client.patterns { removeSubscriber(client, from: pattern, isPattern: true) }
        client.channels = []
        client.patterns = []
        client.version = 2
        client.database = 0
        client.name = .empty
        client.replies = .all
        client.noEvict = false
        (client.user, client.hasSignedIn, client.isAuthenticated) = (
            ACLUser.defaultName, false, allowsUnauthenticatedAccess
        )
        keyspace.reply.version = 2
        keyspace.selected = 0
        keyspace.reply.writeSimpleString("RESET")
    }

    mutating func replyWithTime() {
        keyspace.reply.writeArrayHeader(2)
        keyspace.reply.writeBulk(String(now.wall.milliseconds / 1000))
        keyspace.reply.writeBulk(String(now.wall.milliseconds % 1000 * 1000))
    }

    /// Implements WAIT: replies with the number of replicas that have acknowledged all writes, without waiting for more. See
    /// `StateServerCallbacks.acknowledgedReplicas`.
    mutating func executeWAIT() throws(RedisError) {
        _ = try keyspace.integerArgument(1)
        guard let timeout = keyspace.arguments[2].integer else {
            throw RedisError("timeout is not an integer or out of range")
        }
        if timeout < 0 { throw RedisError("timeout is negative") }
        keyspace.reply.writeInteger(hooks.acknowledgedReplicas())
    }

    mutating func executeROLE() {
        keyspace.reply.writeArrayHeader(3)
        keyspace.reply.writeBulk("master")
        keyspace.reply.writeInteger(0)
        keyspace.reply.writeEmptyArray()
    }

    func setCurrentClientName(_ name: ByteString) throws(RedisError) {
        guard StateServer.isPrintableWithoutSpaces(name) else {
            throw RedisError("Client names cannot contain spaces, newlines or special characters.")
        }
        current.name = name
    }

    static func isPrintableWithoutSpaces(_ text: ByteString) -> Bool {
        text.bytes.allSatisfy { $0 >= 33 && $0 <= 126 }
    }
}
