# Sidekiq through Sentinel: `sidekiq -r` this file. It enqueues jobs that print a counter.
require "sidekiq"

$stdout.sync = true

class CountJob
  include Sidekiq::Worker

  def perform
    puts Sidekiq.redis { |redis| redis.incr("sidekiq") }
  end
end

Sidekiq.configure_server do |config|
  config.logger = Sidekiq::Logger.new($stderr, level: :warn)
  config.redis = {
    url: "redis://mymaster/3",
    password: ENV["PASSWORD"],
    network_timeout: ENV["TIMEOUT"].to_f,
    sentinels: ENV["SENTINEL_PORTS"].split.map { |port|
      {host: "127.0.0.1", port: port.to_i, password: ENV["SENTINEL_PASSWORD"]}
    }
  }
  config.on(:startup) do
    Thread.new do
      loop do
        sleep 0.1
        CountJob.perform_async
      rescue => error
        warn error.inspect
      end
    end
  end
end
