class CreateOrders < ActiveRecord::Migration[6.1]
  def change
    create_table(:orders) { |table| table.integer :amount }
    up_only { execute "INSERT INTO orders (amount) VALUES (5)" }
  end
end
