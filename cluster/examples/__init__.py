"""Complete example document types, each short enough to read in a minute.

counter, text, chat, tictactoe, poll, cards, auction, dice, assistant, visitors, album, cursors, lobby, profiles, inventory,
shop, article, leaderboard, market, expense, trip, tricks.
"""
