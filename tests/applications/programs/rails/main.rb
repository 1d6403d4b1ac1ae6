# Usage: main.rb requests|reads|migrations|probe [OPTION]
require "active_record"
require "json"

$stdout.sync = true

class Item < ActiveRecord::Base
end

def connect(url)
  locks = ARGV[1] != "advisory_locks: false"
  ActiveRecord::Base.establish_connection(url: url, advisory_locks: locks, variables: { statement_timeout: "47s" })
end

def reads
  3.times { |number| puts Item.find(number + 1).to_json }
  puts Item.where(code: 1..20).order(:id).pluck(:name, :created).to_json
  puts Item.find_each(batch_size: 2).map(&:name).to_json
  %w[statement_timeout TimeZone IntervalStyle search_path].each do |name|
    puts Item.connection.select_value("SHOW #{name}")
  end
end

def requests
  8.times { |number| Item.create!(name: "new #{number}", code: 10 + number) }
  Item.transaction do
    Item.lock.find(1).update!(name: "locked")
    Item.transaction(requires_new: true) do
      Item.find(2).destroy!
      raise ActiveRecord::Rollback
    end
  end
  begin
    Item.create!(name: "locked", code: 0)
  rescue ActiveRecord::RecordNotUnique => error
    puts error.class
  end
  Item.upsert_all([{ name: "locked", code: 19 }], unique_by: :name)
  reads
end

def migrations
  ActiveRecord::Migration.verbose = false
  context = ActiveRecord::MigrationContext.new("#{__dir__}/migrations", ActiveRecord::SchemaMigration)
  context.migrate
  context.rollback
  context.migrate
  puts context.get_all_versions.to_json
  puts Item.connection.select_rows("SELECT * FROM orders").to_json
end

# Run one prepared statement in `count` simultaneous transactions, each on a new connection.
def probe(url, count, code)
  connect(url)
  Item.reset_column_information
  barrier = Concurrent::CyclicBarrier.new(count)
  threads = Array.new(count) do
    Thread.new do
      Item.transaction do
        Item.connection.execute("SELECT 1")
        barrier.wait(30)
        Item.find_by(code: code).attributes.except("created")
      end
    rescue ActiveRecord::ActiveRecordError => error
      { error: error.message }
    end
  end
  threads.map(&:value)
end

if ARGV[0] == "probe"
  $stdin.each_line { |line| puts probe(*JSON.parse(line)).to_json }
else
  connect(ENV.fetch("DATABASE_URL"))
  send(ARGV[0])
end
